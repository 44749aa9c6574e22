package dev.leasehold.spring;

import dev.leasehold.InvalidArgumentException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ResolvableType;
import org.springframework.expression.Expression;
import org.springframework.expression.common.CompositeStringExpression;
import org.springframework.expression.common.TemplateParserContext;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.Assign;
import org.springframework.expression.spel.ast.BeanReference;
import org.springframework.expression.spel.ast.CompoundExpression;
import org.springframework.expression.spel.ast.ConstructorReference;
import org.springframework.expression.spel.ast.FunctionReference;
import org.springframework.expression.spel.ast.MethodReference;
import org.springframework.expression.spel.ast.OpPlus;
import org.springframework.expression.spel.ast.Projection;
import org.springframework.expression.spel.ast.PropertyOrFieldReference;
import org.springframework.expression.spel.ast.Selection;
import org.springframework.expression.spel.ast.StringLiteral;
import org.springframework.expression.spel.ast.TypeReference;
import org.springframework.expression.spel.ast.VariableReference;
import org.springframework.expression.spel.standard.SpelExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.expression.spel.support.SimpleEvaluationContext;
import org.springframework.util.ClassUtils;
import org.springframework.util.ObjectUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;

/** The template of a lock's name. It is parsed once, so that arguments are only ever data. */
final class LockName {
  private static final SpelExpressionParser PARSER = new SpelExpressionParser();

  /** What Kotlin names the method that returns the content of a value class. */
  private static final String UNBOX = "unbox-impl";

  /** Where the annotation has the template. */
  enum Place {
    /**
     * The name of a given argument must never change, or instances would not exclude each other.
     */
    VALUE,
    /** As {@code VALUE}, but its copy in {@code names} locks the elements too. */
    VALUE_AND_NAMES,
    /** A collection stands for its elements. */
    NAMES
  }

  private final String template;
  private final Place place;
  private final List<Expression> parts = new ArrayList<>();

  /** The position of each parameter, by its name and as {@code p0} and {@code a0}. */
  private final Map<String, Integer> positions = new HashMap<>();

  private final List<Class<?>> types = new ArrayList<>();

  /** Throws {@link IllegalArgumentException} or SpEL's exception for a bad template. */
  LockName(String template, Place place, Method method, Class<?> beanClass) {
    this.template = template;
    this.place = place;
    String[] names = new DefaultParameterNameDiscoverer().getParameterNames(method);
    for (int i = 0; i < method.getParameterCount(); i++) {
      types.add(ResolvableType.forMethodParameter(method, i, beanClass).toClass());
      positions.putIfAbsent("p" + i, i);
      positions.putIfAbsent("a" + i, i);
      if (names != null) {
        positions.put(names[i], i);
      }
    }
    if (template.isBlank()) {
      throw new IllegalArgumentException("the lock's name is empty");
    }
    Expression whole = PARSER.parseExpression(template, new TemplateParserContext());
    for (Expression part :
        whole instanceof CompositeStringExpression it
            ? it.getExpressions()
            : List.of(whole).toArray(Expression[]::new)) {
      if (part instanceof SpelExpression expression) {
        check(expression.getAST());
        add(expression);
      } else if (part.getExpressionString().matches("(?s).*[#{}].*")) {
        throw new IllegalArgumentException(
            "all calls would share one lock; write an expression as in accounts/#{#id}");
      } else {
        parts.add(part);
      }
    }
  }

  /** One name, or one for each combination of the elements of its collections. */
  List<String> evaluate(@Nullable Object[] arguments) {
    var context = SimpleEvaluationContext.forReadOnlyDataBinding().withInstanceMethods().build();
    positions.forEach((name, position) -> context.setVariable(name, arguments[position]));
    List<String> names = List.of("");
    for (Expression part : parts) {
      Object value = part.getValue(context);
      boolean isKey = part instanceof SpelExpression it && !(it.getAST() instanceof StringLiteral);
      List<String> keys = isKey ? keys(part, value).toList() : List.of(String.valueOf(value));
      names = names.stream().flatMap(name -> keys.stream().map(name::concat)).toList();
    }
    return names;
  }

  private Stream<String> keys(Expression part, @Nullable Object wrapped) {
    Object value = ObjectUtils.unwrapOptional(wrapped);
    if (place == Place.NAMES && !ObjectUtils.isEmpty(value)) {
      Method unbox = ClassUtils.getMethodIfAvailable(value.getClass(), UNBOX);
      if (value instanceof Collection<?> elements) {
        return elements.stream().flatMap(it -> keys(part, it));
      } else if (value instanceof Object[] elements) {
        return keys(part, Arrays.asList(elements));
      } else if (unbox != null) {
        ReflectionUtils.makeAccessible(unbox);
        return keys(part, ReflectionUtils.invokeMethod(unbox, value));
      } else if (value instanceof Map || value.getClass().isArray()) {
        throw new InvalidArgumentException(
            subject(part) + " is a map or an array of primitives",
            "pass a collection or an array of objects, as in #{#amounts.keySet()}");
      }
    }
    return Stream.of(key(part, value));
  }

  private String subject(Expression part) {
    return "%s in the lock name %s".formatted(part.getExpressionString(), template);
  }

  /** At start-up if the declared type tells, and otherwise at each such call. */
  private void refuseIfMisleading(Expression part, Class<?> type) {
    boolean isCollection = Collection.class.isAssignableFrom(type);
    if (place == Place.VALUE && (isCollection || ClassUtils.hasMethod(type, UNBOX))) {
      throw new InvalidArgumentException(
          subject(part)
              + (isCollection
                  ? " is a collection, whose one lock excludes no holder of an element's lock"
                  : " is a boxed Kotlin value class, which gets another lock than a non-null one"),
          "move the name from value to names");
    }
  }

  private String key(Expression part, @Nullable Object value) {
    if (value == null || ObjectUtils.isEmpty(value) || value.toString().isBlank()) {
      throw new InvalidArgumentException(
          subject(part) + (value == null ? " is null" : " is empty"),
          "pass a value, or give a default as in #{#id ?: 'none'}");
    } else if (ClassUtils.getMethod(value.getClass(), "toString").getDeclaringClass()
        == Object.class) {
      throw new InvalidArgumentException(
          subject(part) + " has no toString(), so each instance would get a lock of its own",
          "name its key, as in #{#account.id}");
    }
    refuseIfMisleading(part, value.getClass());
    return value.toString();
  }

  /** Splits {@code 'accounts/' + #id}, which would turn a null into the text "null". */
  private void add(SpelExpression expression) {
    SpelNode node = expression.getAST();
    if (isConcatenation(node)) {
      add(PARSER.parseRaw(node.getChild(0).toStringAST()));
      add(PARSER.parseRaw(node.getChild(1).toStringAST()));
    } else {
      refuseIfMisleading(expression, check(node));
      parts.add(expression);
    }
  }

  private boolean isConcatenation(SpelNode node) {
    return node instanceof OpPlus
        && node.getChildCount() == 2
        && List.of(node.getChild(0), node.getChild(1)).stream()
            .anyMatch(it ->
                it instanceof StringLiteral || check(it) == String.class || isConcatenation(it));
  }

  /** Returns the node's declared type, or {@code Object} if that is unknown. */
  private Class<?> check(SpelNode node) {
    return switch (node) {
      case VariableReference _ -> {
        Integer position = positions.get(node.toStringAST().substring(1));
        if (position == null) {
          throw new IllegalArgumentException(
              "%s is none of the parameters %s; their names need the compiler option -parameters"
                  .formatted(node.toStringAST(), new TreeSet<>(positions.keySet())));
        }
        yield types.get(position);
      }
      case CompoundExpression _ -> {
        Class<?> type = check(node.getChild(0));
        for (int i = 1; i < node.getChildCount(); i++) {
          type = checkMember(type, node.getChild(i));
        }
        yield type;
      }
      case PropertyOrFieldReference _,
          MethodReference _,
          FunctionReference _,
          BeanReference _,
          TypeReference _,
          ConstructorReference _,
          Assign _ ->
          throw new IllegalArgumentException(
              node.toStringAST() + " is not allowed; begin with a parameter, as in #{#order.id}");
      default -> {
        checkChildren(node);
        yield Object.class;
      }
    };
  }

  private Class<?> checkMember(Class<?> type, SpelNode member) {
    if (member instanceof Selection || member instanceof Projection) {
      return Object.class;
    }
    checkChildren(member);
    List<String> names =
        switch (member) {
          case MethodReference it -> List.of(it.getName());
          case PropertyOrFieldReference it -> {
            String suffix = StringUtils.capitalize(it.getName());
            yield List.of(it.getName(), "get" + suffix, "is" + suffix);
          }
          default -> List.of();
        };
    if (names.isEmpty() || type == Object.class || type.isArray()) {
      return Object.class;
    }
    Class<?> boxed = ClassUtils.resolvePrimitiveIfNecessary(type);
    var found = new ArrayList<Class<?>>();
    for (String name : names) {
      for (Class<?> owner : List.of(boxed, Object.class)) {
        Arrays.stream(owner.getMethods())
            .filter(it -> it.getName().equals(name))
            .forEach(it -> found.add(ResolvableType.forMethodReturnType(it, boxed).toClass()));
      }
      Arrays.stream(boxed.getFields())
          .filter(it -> it.getName().equals(name))
          .forEach(it -> found.add(it.getType()));
    }
    if (found.isEmpty()) {
      throw new IllegalArgumentException(type.getName() + " has no public " + names.getFirst());
    }
    return found.stream().distinct().count() == 1 ? found.getFirst() : Object.class;
  }

  private void checkChildren(SpelNode node) {
    for (int i = 0; i < node.getChildCount(); i++) {
      check(node.getChild(i));
    }
  }
}
